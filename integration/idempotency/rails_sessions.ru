# A Rails application with the default cookie sessions and CSRF protection, for test_token_refresh.py.
require "logger"
require "rails"
require "action_controller/railtie"

class Shop < Rails::Application
  config.load_defaults 6.1
  config.eager_load = false
  config.cache_classes = true
  config.hosts.clear
  config.secret_key_base = "only for this test"
  config.logger = Logger.new($stderr)
  config.log_level = :error
end
Shop.initialize!
Shop.routes.draw do
  post "login" => "shop#login"
  get "me" => "shop#me"
  get "form" => "shop#form"
  post "pay" => "shop#pay"
end

class ApplicationController < ActionController::Base
end

class ShopController < ApplicationController
  PAYMENTS = []
  skip_forgery_protection only: :login

  def login
    session[:user] = params[:user]
    head :no_content
  end

  def me
    return redirect_to "/login" unless session[:user]

    render json: { id: session[:user], company_id: 1 }
  end

  def form
    render json: { csrf: form_authenticity_token, payments: PAYMENTS.size }
  end

  def pay
    PAYMENTS << session[:user]
    render json: { user: session[:user], payment: PAYMENTS.size }, status: 201
  end
end

run Shop
