# A shop whose actions know nothing of keys: puma --bind tcp://127.0.0.1:$PORT
require "logger"
require "rails"
require "active_record/railtie"
require "action_controller/railtie"
require_relative "fence"

class Shop < Rails::Application
  config.api_only = true
  config.eager_load = false
  config.cache_classes = true
  config.hosts.clear
  config.secret_key_base = "only for this example"
  config.logger = Logger.new($stderr)
  config.log_level = :error
  config.middleware.use Fence
end
Shop.initialize!
Shop.routes.draw do
  post "payments" => "payments#create"
  post "ping" => proc { [200, {}, []] }
end

class Order < ActiveRecord::Base; end

class Payment < ActiveRecord::Base
  after_commit :mail_receipt

  def mail_receipt
    sleep 0.02
    warn "mailed #{reference}"
  end
end

class PaymentsController < ActionController::API
  # The lamp is sold out, and the sofa's warehouse is down. Any other item raises an exception.
  STATUS_OF_ITEM = { "book" => 201, "lamp" => 409, "sofa" => 503 }.freeze
  Declined = Class.new(StandardError)

  def create
    return head 422 if params[:reference].blank?

    Order.create!(reference: params[:reference])
    payment = Payment.new(reference: params[:reference])
    Payment.transaction do
      payment.save!
      charge(params[:card])
    end
    render json: payment, status: STATUS_OF_ITEM.fetch(params[:item]), location: "/payments/#{payment.id}"
  rescue Declined
    head 402
  end

  private

  def charge(card)
    sleep 0.02
    raise Declined if card == "expired"
  end
end

run Shop
